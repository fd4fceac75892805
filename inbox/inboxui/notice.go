package inboxui

import (
	"strconv"

	"github.com/ackafter/ackafter/internal/text/display"
)

// This file shows the result of an action in a banner. The type request is declared in request.go.

// noticeParams are the parameters of a URL that describe the result of an action.
var noticeParams = []string{"done", "changed", "skipped", "held", "left"}

// banner is the result of an action. Tone is a CSS class, which is "good" only if nothing is left to do.
type banner struct{ Text, Tone string }

// withNotice adds the result of an action to next, the URL to which the browser is redirected. That page shows the
// result in a banner.
func withNotice(next, action string, changed, skipped int) string {
	return extend(next, "done", action, "changed", strconv.Itoa(changed), "skipped", unlessZero(skipped))
}

// fixedNotices has the banners that depend on no number.
var fixedNotices = map[string]banner{
	"correct":           {"Corrected the body and retried the message. A running instance picks it up at its next poll.", "good"},
	"correct-overtaken": {"Corrected the body. The message was not retried, and is still a dead letter.", "warn"},
	"dismiss":           {"Dismissed the notice.", "good"},
	"retire":            {"Retired the name. Its keys stay.", "good"},
	"pause":             {"Paused. The processes stop within 5 s.", "good"},
	"timer-cancel":      {"Canceled the timer. Its job will not run.", "good"},
	"timer-run":         {"The timer is due now. A running instance starts its job at its next poll.", "good"},
	"none-selected":     {"Select at least one message. Nothing was changed.", "bad"},
	// The suffix is the state of the parked message that keeps the pipeline's run from continuing.
	"resolve-discarded": {"Recorded the outcome. The run cannot continue, because its message was discarded. Book or refund the calls that have happened yourself.", "warn"},
	"resolve-dead":      {"Recorded the outcome. The run continues only when you retry its dead letter, which has failed for another reason or is overtaken.", "warn"},
}

// notice returns the banner for the result that withNotice put into the URL. It reads only the action's name and numbers
// from the URL, so a forged link cannot make the page show its own text.
func (r *request) notice() banner {
	changed, _ := positive(r.query, "changed") // Zero if it is missing.
	messages := display.Plural(changed, "message")
	switch done := r.query.Get("done"); {
	case done == "retry":
		return r.countedNotice("Retried "+messages+". A running instance picks up retries at its next poll.", changed)
	case done == "outbox-retry":
		return r.countedNotice("Retried "+messages+". A relay sends them at its next poll.", changed)
	case done == "discard", done == "outbox-discard":
		return r.countedNotice("Discarded "+messages+".", changed)
	case done == "scheduled-late":
		skipped, _ := positive(r.query, "skipped")
		return banner{"Discarded " + messages + ". Not discarded: " + display.Grouped(skipped) + " that were already due, and are sent or run, " +
			"unless someone else has canceled them.", "warn"}
	case done == "resume" && changed == 0:
		return banner{"No operator had paused it.", "warn"}
	case done == "resume":
		return banner{"Resumed. The processes continue within 5 s.", "good"}
	case done == "resolve" && changed == 0:
		return banner{"Recorded the outcome. The run continues when its request or message arrives again.", "good"}
	case done == "resolve":
		return r.countedNotice("Recorded the outcome and retried the dead letter. A running instance continues the run at its next poll.", changed)
	default:
		return fixedNotices[done]
	}
}

// countedNotice adds to text what an action on several messages has left undone.
func (r *request) countedNotice(text string, changed int64) banner {
	var rest string
	// "left" counts the overtaken dead letters that a retry has left out.
	if left, err := positive(r.query, "left"); err == nil {
		rest += " Still dead: " + display.Plural(left, "overtaken message") + "."
	} else if changed == 0 {
		rest += " An earlier click may have done it already."
	}
	if skipped, err := positive(r.query, "skipped"); err == nil {
		rest += " Skipped " + display.Grouped(skipped) + " that had changed or were running."
	}
	// "held" counts the retried messages that still wait for a running handler of their lane.
	if held, err := positive(r.query, "held"); err == nil {
		rest += " " + display.Held(int(held))
	}
	if rest != "" {
		return banner{text + rest, "warn"}
	}
	return banner{text, "good"}
}
