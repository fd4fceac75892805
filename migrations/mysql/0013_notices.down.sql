-- Back to version 12. The notices of unfinished calls are lost, and keys that expire leave none.
-- Each statement commits by itself, and may be repeated.
update inbox_schema set applied = 12 where only_row = 1;
drop table if exists inbox_notices;
