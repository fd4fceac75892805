package sqs

type PublishError = publishError
