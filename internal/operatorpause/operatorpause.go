// Package operatorpause lets the loop tell an adapter that an operator has paused the consumer.
package operatorpause

import "errors"

// Err is the cause with which the loop then cancels a Receive. A deployment often follows such a pause.
var Err = errors.New("an operator has paused the consumer")
