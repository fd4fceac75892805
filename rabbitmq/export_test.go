package rabbitmq

type PublishError = publishError
