-- Back to version 12. The notices of unfinished calls are lost, and keys that expire leave none.
drop table inbox_notices;
update inbox_schema set applied = 12;
