package adapter

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestLastIncidentExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var l LastIncident
		if _, err := l.Recent(); err != nil {
			t.Errorf("without an incident: got %v, want nil", err)
		}
		l.Record(io.EOF)
		<-time.After(incidentWindow)
		if age, err := l.Recent(); age != incidentWindow || !errors.Is(err, io.EOF) {
			t.Errorf("at the end of the window: got %v and %v, want %v and %v", age, err, incidentWindow, io.EOF)
		}
		<-time.After(time.Second)
		if _, err := l.Recent(); err != nil {
			t.Errorf("after the window: got %v, want nil", err)
		}
	})
}
