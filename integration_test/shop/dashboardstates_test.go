package shop_test

import (
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/driver"
)

func tourStates(o *operator) {
	store := kit.OrFatal(inboxsql.New(o.rig.db))(o.t)
	since := time.Now().Add(-5 * time.Hour)
	cause := "dial tcp " + strings.Repeat("broker", 15) + ": " + markup("error")
	reports := []driver.Instance{
		{Consumer: "archive", Stopped: true},
		{Consumer: "mail", State: driver.Failing, Reason: "every message fails", Error: `column "currency" does not exist`},
		{Consumer: "search", State: driver.Working, Pause: driver.PauseUnseen},
		{Consumer: "shipping", State: driver.Disconnected, Reason: "it cannot read from the broker", Error: cause, Lag: -1},
		{Destination: "audit", Stopped: true},
		{Destination: "events", State: driver.Disconnected, Reason: "it cannot publish to the broker", Error: cause},
	}
	for n := range reports {
		i := &reports[n]
		i.ID, i.Worker, i.Since, i.Endpoints = "a", "host:1", since, []string{"kafka:orders"}
		if i.Consumer == "" {
			continue
		}
		if err := store.Register(o.t.Context(), driver.Registration{Consumer: i.Consumer, KeyDefinition: "json:id;v1", Retention: time.Hour}); err != nil {
			o.t.Fatal(err)
		}
	}
	kit.OrFatal(store.SavePause(o.t.Context(), driver.Pause{Consumer: "search", Reason: driver.PauseOperator}, 0))(o.t)
	for _, screen := range []struct {
		name  string
		width int64
	}{{"desktop", 1280}, {"phone", 390}} {
		o.resize(screen.width)
		if err := store.SaveInstances(o.t.Context(), reports, false); err != nil {
			o.t.Fatal(err)
		}
		o.open("").shows("disconnected for 5h", "lag unknown", "failing for 5h", `column "currency"`, "stopped for",
			"not confirmed by host:1", "It cannot publish").showsMarkup("error")
		got := evaluate[[]string](o.tab, `() => [...document.querySelectorAll(".cards .heading, tbody tr")].
			map(e => e.querySelector("h2, a").innerText + " " + e.querySelector(".badge").classList.item(1)).filter(s => !s.startsWith("billing"))`)
		if want := []string{"shipping bad", "mail bad", "search warn", "archive null", "events bad", "audit null"}; !slices.Equal(got, want) {
			o.t.Errorf("the order and the colors are %q, want %q", got, want)
		}
		o.picture("states on a " + screen.name)
	}
	o.open("?consumer=archive")
	o.click("a.button", "Retire").shows("Retire archive?")
	o.click("main button", "Retire").shows("Retired: archive")
	o.click("nav a", "Actions").shows("retire", "archive") // Its note is empty.
	o.rig.wantAction("retire", 1)
}
