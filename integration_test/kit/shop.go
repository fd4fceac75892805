package kit

import (
	"time"

	"github.com/ackafter/ackafter/keyfunc"
)

var LedgerKey = keyfunc.JSON("orderId", "eventType")

const (
	ShopSecret   = "the payment provider's secret"
	ShopPatience = 3 * time.Minute
)
