create table notes (note text primary key);
insert into notes values ('init');
