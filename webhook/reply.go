package webhook

import (
	"errors"
	"fmt"
	"net/http"
)

// Reply is the content of a 2xx response, or of any response of Sender.ReplyTo.
type Reply struct {
	// Body is the body. Default: none.
	Body string
	// ContentType is the type of Body. Default: text/plain.
	ContentType string
	// Header holds further headers.
	Header http.Header
	// Status is from 200 to 299, and 204 and 205 exclude a Body. In Sender.Reply anything else is an error, and in the
	// reply to a challenge it means 200. Default 200. Sender.ReplyTo has other rules.
	Status int
}

func (r *Reply) validate() error {
	switch allowsNoBody := r.Status == http.StatusNoContent || r.Status == http.StatusResetContent; {
	case r.Status != 0 && r.Status/100 != 2:
		return fmt.Errorf("field Reply.Status: is %d, and must be from 200 to 299", r.Status)
	case allowsNoBody && r.Body != "":
		return errors.New("field Reply.Body: must be empty with the Status 204 or 205")
	}
	return nil
}

// addTo makes r the reply of e.
func (r *Reply) addTo(e *Event) {
	if r.validate() == nil {
		e.status = r.Status
	}
	if r.Body != "" {
		e.Reply = []byte(r.Body)
	}
	e.ReplyHeader = r.Header.Clone()
	if r.ContentType == "" {
		return
	}
	if e.ReplyHeader == nil {
		e.ReplyHeader = http.Header{}
	}
	e.ReplyHeader.Set("Content-Type", r.ContentType)
}
