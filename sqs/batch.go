package sqs

import (
	"errors"
	"slices"
	"strconv"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/ackafter/ackafter/broker"
)

// errNoResult is the result of a batch entry that is missing from the response.
var errNoResult = errors.New("the response has no result for this message")

// entryError is the failure of one entry of a batch request.
type entryError struct {
	code, text  string
	senderFault bool
}

// Error implements error.
func (e *entryError) Error() string { return e.code + ": " + e.text }

// permanent reports whether SQS blames the entry itself, so that a retry is unlikely to help.
func (e *entryError) permanent() bool { return e.senderFault && !throttleCode(e.code) }

// Is makes a permanent error match broker.ErrRejected.
func (e *entryError) Is(target error) bool { return target == broker.ErrRejected && e.permanent() }

// entryID returns the id of the entry at index i of a batch request.
func entryID(i int) *string { return aws.String(strconv.Itoa(i)) }

// batchResults returns the result of each of a request's n entries: nil, an *entryError or errNoResult.
// idOf returns the id of a successful entry.
func batchResults[T any](n int, successful []T, failed []types.BatchResultErrorEntry, idOf func(T) *string) []error {
	results := slices.Repeat([]error{errNoResult}, n)
	set := func(id *string, result error) {
		if i, err := strconv.Atoi(aws.ToString(id)); err == nil && i >= 0 && i < n {
			results[i] = result
		}
	}
	for _, s := range successful {
		set(idOf(s), nil)
	}
	for _, f := range failed {
		set(f.Id, &entryError{code: plainCode(aws.ToString(f.Code)), text: aws.ToString(f.Message), senderFault: f.SenderFault})
	}
	return results
}
