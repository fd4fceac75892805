# shellcheck shell=bash
# Divides the full tier into parts. run-tests sources it.

# set_part FOLDER sets part. The first match counts and the last matches all, so each package is in exactly one part.
# shellcheck disable=SC2034
set_part() {
  case $1 in
  . | cmd/ackafter | internal/cli* | internal/replay* | internal/repository | integration_test/upgrade | tools/releasedcode) part=compat ;;

  inbox/inboxpgx | inbox/inboxsql | inbox/inboxtest | internal/driver* | internal/sqlstore/dialect*) part=stores ;;
  migrations | integration_test/migrations | integration_test/pgpool | integration_test/plans) part=stores ;;
  integration_test/database | recipes/differential) part=stores ;;

  broker* | kafka* | rabbit* | sqs* | internal/kafka/*) part=brokers ;;
  integration_test/kafka* | integration_test/recovery | integration_test/relay) part=brokers ;;

  integration_test/sources) part=sources ;;
  integration_test/faults) part=faults ;;
  integration_test/fleets | integration_test/pacing) part=fleets ;;
  integration_test/chaos) part=chaos ;;
  integration_test/ledgers) part=ledgers ;;
  integration_test/failoverledger) part=failovers ;;
  integration_test/swarm | internal/loop/histories) part=swarm ;;
  examples/shop | integration_test/shop | integration_test/app) part=shop ;;

  *) part=core ;;
  esac
}

# rabbitmq_tests prints the -run pattern for the scenarios that the part rabbitmq4 repeats. A test that has a subtest for
# each broker must be listed, because its own name does not mention RabbitMQ.
rabbitmq_tests() {
  local IFS='|' by_broker=(
    SourceScenario StopOutlastsTheWindow TwoSubscribers TwoInstances MoveToAnotherBroker NewcomerTakesNoMessage
    NothingIsSentAfterPublishGaveUp RelayCutOff EverySourceShowsALostBroker DatabaseOutage MessageKillsProcess
    KillsBlameNobody AloneOnAQueue Shop
  )
  echo "Rabbit|DeadLettersAreCopied|QueueFleet/(quorum|classic)|KillPoints/././rabbitmq|^Test(${by_broker[*]})$/(?i)rabbitmq"
}

# services_of PART prints the shared servers of a part, and fails if there is no such part.
services_of() {
  local common='pg15 pgdurable pgbouncer kafka' queues='rabbitmq elasticmq' mysql='mariadb mysql80 mysql84 mysql96'
  case $1 in
  core) echo "$common $queues $mysql pg19 kafka3" ;;
  stores) echo "$common $mysql pg19" ;;
  brokers | sources) echo "$common $queues $mysql kafkasecure" ;;
  faults) echo "$common $queues kafka3" ;;
  chaos | fleets) echo "$common $queues" ;;
  ledgers) echo "$common $mysql" ;;
  failovers) echo "$common" ;;
  swarm) echo "pg15 pgbouncer mariadb mysql84" ;;
  shop) echo "$common $queues mysql84" ;;
  compat) echo "$common $queues $mysql" ;;
  *) return 1 ;;
  esac
}
