-- Back to version 7. Messages that were not published yet are lost.
drop table inbox_outbox_leases;
drop table inbox_outbox;
alter table inbox_schema drop column applied;
