package repository_test

import (
	"testing"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// The code in the package comments stands in files that tests run.
func TestPackageTours(t *testing.T) {
	t.Parallel()
	testenv.RequireDocCode(t, "../../doc.go", "../../examples/service/main.go")
	testenv.RequireDocCode(t, "../../inbox/doc.go", "../../integration_test/features/readme_test.go")
	testenv.RequireDocCode(t, "../../outbox/doc.go", "../../outbox/example_test.go", "../../integration_test/relay/outboxopen_test.go")
	testenv.RequireDocCode(t, "../../idempotency/doc.go", "../../recipes/routers/docs_test.go")
	testenv.RequireDocCode(t, "../../webhook/doc.go", "../../webhook/docs_test.go")
	testenv.RequireDocCode(t, "../../pipeline/doc.go", "../../pipeline/docs_test.go")
}

func TestGuideToWiringWithoutAnApp(t *testing.T) {
	t.Parallel()
	testenv.RequireDocCode(t, "../../docs/without-app.md",
		"../../outbox/example_test.go", "../../webhook/docs_test.go", "../../recipes/routers/docs_test.go", "../../inbox/inboxui/example_test.go")
}
