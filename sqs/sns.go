package sqs

import (
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/sqsmessage"
)

// The headers for the metadata of an SNS notification.
const (
	HeaderSNSTopic     = "AWS.SNS.TopicArn"
	HeaderSNSMessageID = "AWS.SNS.MessageId"
	HeaderSNSSubject   = "AWS.SNS.Subject"
)

func unwrapSNS(m *broker.Message) { sqsmessage.UnwrapSNS(m) }
