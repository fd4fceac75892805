# PostgreSQL, MySQL and the three brokers, for the examples billing, shop, kafka-orders, rabbitmq-orders and sqs-orders.
# The comment at the top of each example says how to create its topic or queue.
#
#   docker compose -f examples/compose.yaml up --wait
#   docker compose -f examples/compose.yaml down --volumes
#
# The passwords are public, so every port is bound to loopback.
name: ackafter

services:
  postgres: # postgres://shop:shop@localhost/shop
    image: postgres:18
    environment:
      POSTGRES_USER: shop
      POSTGRES_PASSWORD: shop
      POSTGRES_DB: shop
    ports: ["127.0.0.1:5432:5432"]
    healthcheck:
      # Over TCP: the temporary server of the first start listens only on a socket.
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, shop]
      interval: 2s
      retries: 30

  mysql: # shop:shop@tcp(localhost)/shop
    image: mysql:8.4
    environment:
      MYSQL_USER: shop
      MYSQL_PASSWORD: shop
      MYSQL_DATABASE: shop
      MYSQL_RANDOM_ROOT_PASSWORD: "yes"
    ports: ["127.0.0.1:3306:3306"]
    healthcheck:
      test: [CMD, mysqladmin, ping, --host, 127.0.0.1]
      interval: 2s
      retries: 60

  kafka: # localhost:9092, which the image advertises by default
    image: apache/kafka:4.4.0
    ports: ["127.0.0.1:9092:9092"]
    healthcheck:
      test: [CMD, /opt/kafka/bin/kafka-topics.sh, --bootstrap-server, "localhost:9092", --list]
      interval: 10s
      timeout: 20s
      retries: 12

  rabbitmq: # amqp://guest:guest@localhost:5672/, and http://localhost:15672
    image: rabbitmq:4.2-management
    ports: ["127.0.0.1:5672:5672", "127.0.0.1:15672:15672"]
    healthcheck:
      # rabbitmq-diagnostics, run as root, could create a cookie file that the server cannot read.
      test: [CMD, bash, -c, ": </dev/tcp/127.0.0.1/5672 && : </dev/tcp/127.0.0.1/15672"]
      interval: 5s
      retries: 24

  sqs: # ElasticMQ at http://localhost:9324; it accepts any credentials
    image: softwaremill/elasticmq-native:1.7.1
    ports: ["127.0.0.1:9324:9324"]
