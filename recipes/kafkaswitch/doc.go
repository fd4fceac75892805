// Package kafkaswitch tests rolling deploys in which a consumer group changes its Kafka client.
package kafkaswitch
