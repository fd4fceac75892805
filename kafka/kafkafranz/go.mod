module github.com/ackafter/ackafter/kafka/kafkafranz

go 1.27.0

// This applies only in the checkout. Users get at least the version below, which must exist.
replace github.com/ackafter/ackafter => ../../

require (
	github.com/ackafter/ackafter v0.0.0-20270110132238-5362ee35d15a
	// The source relies on the order of this version's group callbacks.
	github.com/twmb/franz-go v1.22.6
	github.com/twmb/franz-go/pkg/kmsg v1.15.3
)

require (
	github.com/klauspost/compress v1.21.1 // indirect
	github.com/pierrec/lz4/v4 v4.2.1 // indirect
	github.com/segmentio/kafka-go v0.4.51 // indirect
	github.com/xdg-go/scram v1.4.1 // indirect
	github.com/xdg-go/stringprep v1.0.5 // indirect
	golang.org/x/sync v0.25.0 // indirect
	golang.org/x/text v0.45.0 // indirect
)
