package sqs

import (
	"testing"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
)

// Of the URL of a queue in AWS only the region is kept, so the SDK must get from there to the same
// host. An SDK that does not know a partition takes amazonaws.com. The resolver sends no request.
func TestRegionLeadsToTheHostOfTheQueue(t *testing.T) {
	t.Parallel()
	for _, host := range []string{
		"sqs.eu-west-1.amazonaws.com",
		"sqs.cn-north-1.amazonaws.com.cn",
		"sqs.us-gov-west-1.amazonaws.com",
		"sqs.eusc-de-east-1.amazonaws.eu",
	} {
		a, err := parseURL("https://" + host + "/123456789012/orders")
		if err != nil {
			t.Fatal(err)
		}
		endpoint, err := awssqs.NewDefaultEndpointResolverV2().ResolveEndpoint(t.Context(), awssqs.EndpointParameters{Region: &a.region})
		if err != nil || endpoint.URI.Host != host {
			t.Errorf("region %q leads to %q, %v, want %q", a.region, endpoint.URI.Host, err, host)
		}
	}
}
