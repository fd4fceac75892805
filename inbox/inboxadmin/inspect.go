package inboxadmin

import (
	"context"

	"github.com/ackafter/ackafter/internal/operations"
)

type (
	// Stats has the numbers and states of consumers, the purge and the outbox.
	Stats = operations.Stats

	// KeyFilter selects the rows of one message key.
	KeyFilter = operations.KeyFilter

	// KeyHistory is all that is stored about a key.
	KeyHistory = operations.KeyHistory

	// SearchRequest selects keys by their beginning.
	SearchRequest = operations.SearchRequest

	// SearchResult is one page of found keys.
	SearchResult = operations.SearchResult

	// ActionFilter selects stored actions.
	ActionFilter = operations.ActionFilter

	// PastAction is an operator's stored action.
	PastAction = operations.PastAction
)

// Stats returns the statistics of one consumer, or of all for an empty name. The error wraps
// inbox.ErrNotFound if the database has no row of the named consumer.
func (a *Admin) Stats(ctx context.Context, consumer string) (Stats, error) {
	return a.internal().Stats(ctx, consumer)
}

// History looks up a message key. An unknown or purged key has an empty history, and is no error.
// Its cost is that of Search.
func (a *Admin) History(ctx context.Context, f KeyFilter) (KeyHistory, error) {
	return a.internal().History(ctx, f)
}

// Search finds keys and parked messages by the beginning of their key.
//
// No index begins with the key, because it would slow down every claim. So Search looks into the
// primary key once for each tenant and consumer, and its time depends on their number and not on that
// of the keys. Set r.Tenant to avoid that.
//
// On Citus, Search reads all keys of r.Tenant, or of all tenants if that is empty. With both r.Tenant and
// r.Consumer, it reads only those that match.
func (a *Admin) Search(ctx context.Context, r SearchRequest) (SearchResult, error) {
	return a.internal().Search(ctx, r)
}

// Actions returns the stored actions that have not expired, newest first, with an element for each part unless
// f.Fold is set.
func (a *Admin) Actions(ctx context.Context, f ActionFilter) ([]PastAction, error) {
	return a.internal().Actions(ctx, f)
}
