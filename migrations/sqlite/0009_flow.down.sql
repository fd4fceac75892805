-- Back to version 8. Stored pauses end, and scheduled messages that no relay has found due are lost.
drop table inbox_scheduled;
drop table inbox_pauses;
update inbox_schema set applied = 8;
