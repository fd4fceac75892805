-- Back to version 9. The reports of instances are lost, and so are the actions of operators, with the originals of corrected bodies.
drop table inbox_actions;
drop table inbox_instances;
update inbox_schema set applied = 9;
