-- Back to version 13. Nothing is lost, and releases before 0.8.0 start again.
-- Each statement commits by itself, and may be repeated.
update inbox_schema set version = 7, applied = 13 where only_row = 1;
