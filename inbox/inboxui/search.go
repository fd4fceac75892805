package inboxui

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/operations"
)

// search is the data of the template "search".
type search struct {
	Found []operations.FoundKey
	// Match says how the keys were found, for example by whole parts (separated by "|") or by any prefix. Next is where
	// the next page begins, and is zero on the last page.
	Match     string
	Next      inbox.Key
	Text      string
	Consumers []operations.Consumer
	// Running lists the matching keys whose handlers are running. Behind names the consumers that may not have reached
	// a message yet, with their states.
	Running []operations.RunningKey
	Behind  []string
	// Jobs has the jobs whose key, timer's id or cause matches. Only the first page has any.
	Jobs *operations.FoundJobs
}

// getSearch shows one page of the keys that begin with the parameter "q".
func getSearch(ctx context.Context, r *request) (response, error) {
	q := r.query
	req := operations.SearchRequest{
		Text: q.Get("q"), Consumer: q.Get("consumer"), Tenant: q.Get("tenant"), Match: operations.Match(q.Get("match")), Limit: pageSize,
		After: inbox.Key{Tenant: q.Get("after_tenant"), Consumer: q.Get("after_consumer"), MessageKey: q.Get("after_key")},
	}
	if req.Match != operations.MatchBest && req.Match != operations.MatchParts && req.Match != operations.MatchPrefix {
		return nil, failf(http.StatusBadRequest, `The parameter "match" must be parts or prefix.`)
	}
	result, err := r.admin.Search(ctx, req)
	// Pasted text often has white space around it, but a key may have that too.
	if trimmed := strings.TrimSpace(req.Text); err == nil && len(result.Keys) == 0 && trimmed != req.Text {
		req.Text = trimmed
		result, err = r.admin.Search(ctx, req)
	}
	if err != nil {
		return nil, err
	}
	v := search{Found: result.Keys, Match: string(result.Match), Next: result.Next, Text: req.Text}
	if v.Consumers, err = r.admin.Consumers(ctx); err != nil {
		return nil, err
	}
	if err := v.addStates(ctx, r); err != nil {
		return nil, err
	}
	v.Jobs = new(operations.FoundJobs)
	if req.After == (inbox.Key{}) {
		// Any beginning counts for jobs only if it does for the listed keys.
		v.Jobs, err = r.findJobs(ctx, v.Text, req.Match == operations.MatchPrefix || result.Match == operations.MatchPrefix && len(result.Keys) > 0)
	}
	return page{template: "search", title: strings.TrimSpace("Search " + v.Text), data: v}, err
}

// addStates adds information from the consumers' heartbeats: the matching keys whose handlers are running and that have
// no committed row yet, and the consumers that are behind.
func (v *search) addStates(ctx context.Context, r *request) error {
	if v.Text == "" {
		return nil
	}
	states, err := r.admin.States(ctx)
	for _, name := range slices.Sorted(maps.Keys(states)) {
		for _, k := range states[name].Running {
			listed := slices.ContainsFunc(v.Found, func(f operations.FoundKey) bool { return f.Key == k.Key })
			if !listed && v.matches(k.MessageKey) && k.Consumer == cmp.Or(r.query.Get("consumer"), name) && k.Tenant == cmp.Or(r.query.Get("tenant"), k.Tenant) {
				v.Running = append(v.Running, k)
			}
		}
	}
	v.Behind = r.consumersBehind(states)
	return err
}

// matches reports whether a key begins with the search text in the way that the found keys do. If those were matched by
// whole parts, the text must end at a "|" or at the key's end.
func (v *search) matches(key string) bool {
	rest, ok := strings.CutPrefix(key, v.Text)
	return ok && (v.Match != string(operations.MatchParts) || rest == "" || rest[0] == '|')
}
