package kafkafranz_test

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/ackafter/ackafter/kafka/kafkafranz"
)

// Open refuses an option that could lose messages, before it connects.
func ExampleOpen_refusedOption() {
	_, err := kafkafranz.Open(context.Background(), []string{"kafka.invalid:9092"}, "billing", []string{"orders"}, nil, kgo.GreedyAutoCommit())
	fmt.Println(err)
	// Output:
	// kafkafranz: open: the option kgo.GreedyAutoCommit is not allowed: automatic commits include unhandled records; set Config.CommitInterval
}
