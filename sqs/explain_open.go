package sqs

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"

	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

const (
	adviceEndpoint    = "check Config.Endpoint, AWS_ENDPOINT_URL and any proxies"
	adviceCredentials = "none were found: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, AWS_PROFILE, or give the process a role"

	// metadataService is the last source in the default credential chain.
	metadataService = "ec2imds"
)

// explainOpen is explainTo for Open and OpenPublisher. It treats more errors as final, so that a
// configuration mistake shows at once. Later, the same errors may be temporary failures of a proxy or a
// credential service.
func explainOpen(who role, err error) error {
	var address *types.InvalidAddress
	var empty *credentials.StaticCredentialsEmptyError
	var certificate *tls.CertificateVerificationError
	var unknown *net.DNSError
	switch {
	case errors.As(err, &address) || errorCode(err) == "InvalidAddress":
		return fmt.Errorf("%w: the server rejects the address: check the URL and the region: %w", ErrMalformed, err)
	case errors.As(err, &empty) || askedMetadata(err):
		return fmt.Errorf("%w: %s: %w", ErrLogin, adviceCredentials, err)
	case errors.As(err, &certificate):
		return fmt.Errorf("%w: its certificate cannot be verified: check the host of the endpoint and the trusted authorities: %w", ErrNotSQS, err)
	case errors.Is(err, http.ErrSchemeMismatch):
		return fmt.Errorf("%w: it uses HTTP without TLS: start the endpoint with http://: %w", ErrNotSQS, err)
	case errors.As(err, &unknown) && unknown.IsNotFound:
		return fmt.Errorf("check the region and the endpoint: %w", err) // It may be temporary.
	}
	if what := foreignResponse(err); what != "" {
		return fmt.Errorf("%w: it returns %s: %s: %w", ErrNotSQS, what, adviceEndpoint, err)
	}
	return explainTo(who, err)
}

// askedMetadata reports whether the credential chain reached its last source and failed.
func askedMetadata(err error) bool {
	for {
		var operation *smithy.OperationError
		if !errors.As(err, &operation) {
			return false
		}
		if operation.Service() == metadataService {
			return true
		}
		err = operation.Err
	}
}

// foreignResponse describes a response that cannot have come from SQS, or returns "". It ignores statuses from
// 500, which any proxy may send and which are temporary.
func foreignResponse(err error) string {
	var unreadable *smithy.DeserializationError
	var response *smithyhttp.ResponseError
	if !errors.As(err, &unreadable) || !errors.As(err, &response) || response.Response == nil || response.HTTPStatusCode() >= http.StatusInternalServerError {
		return ""
	}
	kind := response.Response.Header.Get("Content-Type")
	if strings.Contains(kind, "json") {
		return "" // The response was truncated.
	}
	if kind == "" {
		kind = "unknown content"
	}
	return fmt.Sprintf("HTTP %d with %.50s", response.HTTPStatusCode(), kind)
}
