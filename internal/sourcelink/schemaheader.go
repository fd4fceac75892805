package sourcelink

import (
	"slices"

	"github.com/ackafter/ackafter/broker"
)

// SchemaHeader finds the header in which a schema registry serializer names the schema of a body. A body with that header has
// no prefix. It returns the header's last value, as the registry's deserializers do.
func SchemaHeader(headers broker.Headers) (value []byte, found bool) {
	for _, h := range slices.Backward(headers) {
		if h.Name == "__value_schema_id" {
			return h.Value, len(h.Value) > 0
		}
	}
	return nil, false
}
