package inbox

// keyState says whether a message has a key to claim, and otherwise why not.
type keyState int

const (
	keyValid keyState = iota
	// keyFiltered: Config.Filter has rejected the message.
	keyFiltered
	// keyPending: a user's function has reported an Outage or a Postpone, see failure_rederive.go.
	keyPending
	// keyInvalid: a user's function has failed for good.
	keyInvalid
	// keyRejected: the database rejects the claim.
	keyRejected
)

// keyStatus is a keyState with its cause. The zero value is that of a valid key.
type keyStatus struct {
	state keyState
	err   error
}

// statusOf returns the status of a key whose derivation has returned err.
func statusOf(err error) keyStatus {
	switch {
	case err == nil:
		return keyStatus{}
	case err == errFiltered: //nolint:errorlint // It is never wrapped.
		return keyStatus{keyFiltered, err}
	case isTemporary(err):
		return keyStatus{keyPending, err}
	}
	return keyStatus{keyInvalid, err}
}

func (t *task) hasKey() bool    { return t.key.state == keyValid }
func (t *task) filtered() bool  { return t.key.state == keyFiltered }
func (t *task) awaitsKey() bool { return t.key.state == keyPending }
