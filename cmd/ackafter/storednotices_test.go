package main

import (
	"testing"
	"time"
)

// The expectations are those of testdata/compat/README.md.
func TestStoredDataVersion13(t *testing.T) {
	t.Parallel()
	for _, dialect := range []string{"postgres", "sqlite", "mysql"} {
		t.Run(dialect, func(t *testing.T) {
			t.Parallel()
			term := loadFixture(t, dialect, "v13")
			term.must("migrate", "up")
			term.purgeAll()
			notices := term.notices()
			if len(notices) != 2 || !notices[0].StartedAt.Before(notices[1].StartedAt) {
				t.Fatalf("notices %+v", notices)
			}
			for _, got := range notices {
				got.StartedAt = got.StartedAt.Truncate(time.Second)
				want := notice{
					ID: got.ID, Consumer: "checkout", Step: "charge", CorrelationID: "ed568def-d3f3-8444-8849-6856f333f302",
					StartedAt: time.Date(2027, 1, 5, 2, 43, 43, 0, time.UTC),
				}
				if got != want {
					t.Errorf("notice %+v, want %+v", got, want)
				}
			}
			term.run("pipeline", "dismiss", notices[0].ID).expect(t, exitOK)
			if left := term.notices(); len(left) != 1 || left[0] != notices[1] {
				t.Errorf("after the first is dismissed: %+v", left)
			}
		})
	}
}
