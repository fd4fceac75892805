package inboxui

import (
	"maps"
	"net/url"
	"strconv"
	"strings"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
)

// Every link consists only of a query string, so that the browser keeps the path under which the dashboard is mounted.

// link returns the URL of a view. pairs are names and values; it omits empty values.
func link(view string, pairs ...string) string {
	return extend("?", append([]string{"view", view}, pairs...)...)
}

// extend adds parameters to a URL from link.
func extend(to string, pairs ...string) string {
	for i := 0; i+1 < len(pairs); i += 2 {
		if pairs[i+1] == "" {
			continue
		}
		if !strings.HasSuffix(to, "?") {
			to += "&"
		}
		to += pairs[i] + "=" + url.QueryEscape(pairs[i+1])
	}
	return to
}

// here returns the URL of the current page with some parameters replaced. It drops the parameters that show the result
// of an action.
func (r *request) here(pairs ...string) string {
	query := maps.Clone(r.query)
	for _, name := range noticeParams {
		query.Del(name)
	}
	query.Del("list") // Only backToList needs it.
	for i := 0; i < len(pairs); i += 2 {
		query.Del(pairs[i])
	}
	return extend("?"+query.Encode(), pairs...)
}

func keyLink(k inbox.Key) string {
	return link("key", "key", k.MessageKey, "tenant", k.Tenant)
}

// causeLink returns the URL of the key whose handler has added a job.
func causeLink(j driver.JobRecord) string {
	return keyLink(inbox.Key{Tenant: j.Tenant, MessageKey: j.Cause.MessageKey})
}

func messageLink(view string, id int64) string { return link(view, "id", decimal(id)) }

func resolveLink(k inbox.Key, step string) string {
	return link("resolve", "key", k.MessageKey, "consumer", k.Consumer, "tenant", k.Tenant, "step", step)
}

func decimal(n int64) string { return strconv.FormatInt(n, 10) }
