package inboxui_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox/inboxadmin"
)

func TestASecondPauseNeverShortensTheFirst(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		s.handle(t, event("1", "paid"))
		ann, bob := s.open(t, everything), s.open(t, everything)
		bob.header.Set("User", "bob")
		for _, target := range []string{"consumer=billing", "destination=mail"} {
			ofAnn, ofBob := ann.get("?view=pause&"+target), bob.get("?view=pause&"+target)
			ofBob.submit("for", "1h", "note", "upgrade").shows(ok, "Paused.")
			ofAnn.submit("for", "8s").shows(http.StatusConflict, "already paused by bob").lacks("inboxadmin", "inboxsql")
			ofAnn.submit("note", "bank is down").shows(ok, "Paused.")
			ofBob.submit("for", "8s").shows(http.StatusConflict, "already paused by ann", "until someone resumes it", "bank is down")
			ofBob.submit().shows(http.StatusConflict, "already paused by ann")
			ofAnn.submit("for", "8s").shows(http.StatusConflict, "already paused by ann")
			ofAnn.submit("note", "still down").shows(http.StatusConflict, "already paused by ann", "bank is down")
			ofAnn.submit("note", "bank is down").shows(ok, "Paused.")
		}
		s.wantCount(t, 2, "inbox_pauses where until is null and note = 'upgrade; bank is down'")
		s.wantCount(t, 6, "inbox_actions")
	})
}

func TestOneOfSimultaneousPausesIsStored(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		s.handle(t, event("1", "paid"))
		_, err := s.admin.As("", "").Pause(t.Context(), "billing", time.Hour, "has ended")
		noError(t, err)
		s.exec(t, "update inbox_pauses set until = paused_at")
		var operators sync.WaitGroup
		for i := range 4 {
			operators.Go(func() {
				user := fmt.Sprint("user", i)
				if _, err := s.admin.As(user, "").Pause(t.Context(), "billing", 0, user); err != nil && !errors.Is(err, inboxadmin.ErrAlreadyPaused) {
					t.Error(err)
				}
			})
		}
		operators.Wait()
		s.wantCount(t, 1, "inbox_actions")
		s.wantCount(t, 1, "inbox_actions as a join inbox_pauses as p on p.note = a.actor")
	})
}

func TestNotesCountCharactersAndAreShownWhole(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		s.handle(t, event("1", "paid"))
		v := s.open(t, everything)
		note := strings.Repeat("я", 499) + "!"
		v.get("?view=pause&consumer=billing").submit("note", note+"!").shows(http.StatusBadRequest, "at most 500 characters")
		v.get("?view=pause&consumer=billing").submit("note", note).shows(ok, "Paused.", note)
		v.get("?view=actions").shows(ok, note)
		v.get("?view=retire&consumer=billing").submit("note", strings.Repeat("語", 500)).shows(ok, "Retired")
		v.get("?view=actions").shows(ok, "retire", strings.Repeat("語", 500))
	})
}
