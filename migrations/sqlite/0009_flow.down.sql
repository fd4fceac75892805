-- Back to version 8. Stored pauses end.
drop table inbox_pauses;
update inbox_schema set applied = 8;
