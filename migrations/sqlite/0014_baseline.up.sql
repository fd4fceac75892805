-- ackafter inbox for SQLite, version 14: releases before 0.8.0 no longer start. Stop their processes first.

-- Column version is the last migration that a release must know.
update inbox_schema set version = 13, applied = 14;
