package column

import "strings"

// This file alone encodes and decodes the labels that follow the worker's name in the column inbox.worker. They
// decide whether a message runs, and are a stored format.

const corrected = " [corrected]"

// WithCorrected labels the key's row of a message whose body an operator has corrected.
func WithCorrected(worker string) string { return worker + corrected }

// IsCorrected reports whether a row has that label.
func IsCorrected(worker string) bool { return strings.Contains(worker, corrected) }

// WorkerName returns the worker's name without any label.
func WorkerName(worker string) string {
	name, _, _ := strings.Cut(worker, KeyChangeStart)
	return strings.TrimSuffix(name, corrected)
}
