package cron

import (
	"time"

	"github.com/ackafter/ackafter/keyfunc"
)

// Slot is the arguments of a slot's job. Its JSON is a stored format.
type Slot struct {
	// At is in UTC. It is the job's key.
	At   time.Time `json:"cron_slot"`
	Zone string    `json:"zone"`
}

// Key is the key function of every schedule. Its definition tells a schedule from a job.
var Key = keyfunc.JSON("cron_slot")

// Time returns the slot in the zone of the expression that has made it.
func (s Slot) Time() (time.Time, error) {
	zone, err := time.LoadLocation(s.Zone)
	if err != nil {
		return time.Time{}, err
	}
	return s.At.In(zone), nil
}
