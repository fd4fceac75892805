-- ackafter inbox, version 14: releases before 0.8.0 no longer start. Stop their processes first.
-- Each statement commits by itself, and may be repeated.

-- Column version is the last migration that a release must know.
update inbox_schema set version = 13, applied = 14 where only_row = 1;
