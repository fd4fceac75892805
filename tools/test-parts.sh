# shellcheck shell=bash
# Divides the full tier into parts. run-tests sources it.

# set_part UNIT sets part. A unit is the folder of a package, or FILE:TEST for a test of the package
# integration_test. The first match counts and the last matches all, so each unit is in exactly one part.
# shellcheck disable=SC2034
set_part() {
  case $1 in
  . | cmd/ackafter | upgrade*:*) part=compat ;;

  inbox/inboxpgx | inbox/inboxsql | inbox/inboxtest | inbox/driver* | inbox/internal/dialect*) part=stores ;;
  migrations | integration_test/migrations | integration_test/pgpool | integration_test/plans | recipes/differential) part=stores ;;
  *migrations_*:* | mysqlsettings_*:* | check_*:* | standby_*:* | semisync_*:*) part=stores ;;
  cost_*:* | longlane_*:* | realhandlers_*:* | rotatedrole_*:* | sharedpool_*:*) part=stores ;;

  chaos*:* | outboxchain_*:*) part=chaos ;;

  *ledger_*:*) part=ledgers ;;

  integration_test/failoverledger) part=failovers ;;

  integration_test/swarm | inbox/internal/histories) part=swarm ;;

  *fleet*:*) part=fleets ;;

  *kill*:* | fatal_*:* | outage*:* | frozen_*:* | blackhole_*:* | disconnected_*:* | sqsnetwork_*:*) part=faults ;;
  cluster_*:* | publisher_*:* | unclean_*:* | storm_*:* | soak_*:*) part=faults ;;

  broker* | kafka* | rabbit* | sqs* | internal/kafka/* | integration_test/kafka* | integration_test/recovery) part=brokers ;;
  outbox*:* | rebalance_*:* | sources_*:* | subscribers_*:* | foreignproducers_*:* | latesend_*:*) part=brokers ;;

  examples/shop | shop*:* | alerts_*:* | dashboard*:*) part=shop ;;

  *) part=core ;;
  esac
}

# services_of PART prints the shared servers of a part, and fails if there is no such part.
services_of() {
  local common='pg15 pgdurable pgbouncer kafka' queues='rabbitmq elasticmq' mysql='mariadb mysql80 mysql84'
  case $1 in
  core) echo "$common $queues $mysql pg18" ;;
  stores) echo "$common $mysql pg18" ;;
  brokers) echo "$common $queues $mysql kafkasecure" ;;
  faults) echo "$common $queues kafka3" ;;
  chaos | fleets) echo "$common $queues" ;;
  ledgers | failovers) echo "$common" ;;
  swarm) echo "pg15 pgbouncer mariadb mysql84" ;;
  shop) echo "$common $queues mysql84" ;;
  compat) echo "$common $queues $mysql" ;;
  *) return 1 ;;
  esac
}
