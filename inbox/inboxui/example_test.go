package inboxui_test

import (
	"context"
	"database/sql"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"

	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/inbox/inboxui"
)

func mountDashboard(mux *http.ServeMux, store *inboxsql.Store, db *sql.DB) error {
	admin, err := inboxadmin.New(store, db, nil) // with inboxpgx, db is stdlib.OpenDBFromPool(pool)
	if err != nil {
		return err
	}
	dashboard, err := inboxui.New(admin, &inboxui.Config{AllowActions: true, User: signedInUser})
	if err != nil {
		return err
	}
	mux.Handle("/admin/inbox", requireSignIn(dashboard))
	return nil
}

// signedInUser and requireSignIn stand for the authentication of your service.
func signedInUser(*http.Request) string { return "ann" }

func requireSignIn(next http.Handler) http.Handler { return next }

// Mount the dashboard in a service.
func ExampleNew() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "inboxui")
	must(err)
	defer func() { must(os.RemoveAll(dir)) }()
	db, err := sql.Open("sqlite", inboxsql.SQLiteDSN(filepath.Join(dir, "shop.db")))
	must(err)
	defer func() { must(db.Close()) }()
	store, err := inboxsql.New(db)
	must(err)
	must(store.Migrate(ctx))

	mux := http.NewServeMux()
	must(mountDashboard(mux, store, db))

	w := httptest.NewRecorder()
	mux.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/admin/inbox?view=failures", nil))
	fmt.Println(w.Code, strings.Contains(w.Body.String(), "There are no dead letters."))
	// Output: 200 true
}

func ExampleCheckHost() {
	handler := inboxui.CheckHost(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	for _, url := range []string{"http://localhost:8484/", "http://example.com:8484/"} {
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, httptest.NewRequestWithContext(context.Background(), http.MethodGet, url, nil))
		fmt.Println(w.Code)
	}
	// Output:
	// 200
	// 421
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
