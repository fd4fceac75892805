module github.com/ackafter/ackafter

go 1.26.0

// go get raises a user's versions to these, so each is the oldest without a known fault that
// affects us. A comment names the fault. tools/with-newest tests the other end.
require (
	// Before 1.36.6, eusc-de-east-1 gets the wrong domain. From there to 1.41.4, a client keeps
	// signing with a clock skew that is gone. The other AWS modules are of the same release.
	github.com/aws/aws-sdk-go-v2 v1.41.5
	github.com/aws/aws-sdk-go-v2/config v1.32.13
	github.com/aws/aws-sdk-go-v2/credentials v1.19.13
	github.com/aws/aws-sdk-go-v2/service/sqs v1.42.25
	github.com/aws/smithy-go v1.24.2
	// inboxpgx needs BatchResults.Tx of 5.12, which also closes an SQL injection in simple-protocol batches. Before 5.13,
	// database/sql could send a statement again that the server had already run.
	github.com/jackc/pgx/v5 v5.13.0
	github.com/mattn/go-isatty v0.0.20
	// Older ones report a refused login or virtual host like an outage.
	github.com/rabbitmq/amqp091-go v1.16.0
	// 0.4.47 cannot join a group on Kafka 4.0.0. 0.4.48 encodes version 5 of OffsetCommit wrongly.
	github.com/segmentio/kafka-go v0.4.49
	github.com/spf13/cobra v1.7.0
	github.com/spf13/pflag v1.0.5
	// Older ones can panic or lose instruments when the global meter provider is set after inboxotel.New.
	go.opentelemetry.io/otel v1.32.0
	go.opentelemetry.io/otel/metric v1.32.0
	go.opentelemetry.io/otel/trace v1.32.0
	golang.org/x/sync v0.22.0
	golang.org/x/text v0.41.0
	golang.org/x/time v0.5.0
	// 1.48.1 reports a stale RowsAffected after RETURNING.
	modernc.org/sqlite v1.48.2
)

require (
	github.com/aws/aws-sdk-go-v2/feature/ec2/imds v1.18.21 // indirect
	github.com/aws/aws-sdk-go-v2/internal/configsources v1.4.21 // indirect
	github.com/aws/aws-sdk-go-v2/internal/endpoints/v2 v2.7.21 // indirect
	github.com/aws/aws-sdk-go-v2/internal/ini v1.8.6 // indirect
	github.com/aws/aws-sdk-go-v2/service/internal/accept-encoding v1.13.7 // indirect
	github.com/aws/aws-sdk-go-v2/service/internal/presigned-url v1.13.21 // indirect
	github.com/aws/aws-sdk-go-v2/service/signin v1.0.9 // indirect
	github.com/aws/aws-sdk-go-v2/service/sso v1.30.14 // indirect
	github.com/aws/aws-sdk-go-v2/service/ssooidc v1.35.18 // indirect
	github.com/aws/aws-sdk-go-v2/service/sts v1.41.10 // indirect
	github.com/dustin/go-humanize v1.0.1 // indirect
	github.com/go-logr/logr v1.4.2 // indirect
	github.com/go-logr/stdr v1.2.2 // indirect
	github.com/google/uuid v1.6.0 // indirect
	github.com/inconshreveable/mousetrap v1.1.0 // indirect
	github.com/jackc/pgpassfile v1.0.0 // indirect
	github.com/jackc/pgservicefile v0.0.0-20240606120523-5a60cdf6a761 // indirect
	github.com/jackc/puddle/v2 v2.2.3 // indirect
	github.com/klauspost/compress v1.20.2 // indirect
	github.com/ncruces/go-strftime v1.0.0 // indirect
	// 4.1.15 refuses valid blocks on some processors. Before 4.1.22, block checksums are wrong.
	github.com/pierrec/lz4/v4 v4.1.22 // indirect
	github.com/remyoudompheng/bigfft v0.0.0-20230129092748-24d4a6f8daec // indirect
	github.com/xdg-go/pbkdf2 v1.0.0 // indirect
	// Older ones quote a password that they refuse in the error.
	github.com/xdg-go/scram v1.3.0 // indirect
	github.com/xdg-go/stringprep v1.0.4 // indirect
	golang.org/x/sys v0.44.0 // indirect
	modernc.org/libc v1.70.0 // indirect
	modernc.org/mathutil v1.7.1 // indirect
	modernc.org/memory v1.11.0 // indirect
)

require github.com/go-sql-driver/mysql v1.9.3

require filippo.io/edwards25519 v1.1.0 // indirect
