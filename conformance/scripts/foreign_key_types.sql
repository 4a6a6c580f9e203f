-- A foreign key compares by the operator, casts and collation of its constraint: in checks, actions and validation.
\set SHOW_CONTEXT never
\pset format unaligned
create domain ref as int;
create table owner (id bigint primary key, code text unique, day date unique);
insert into owner values (1, 'ab', '2024-05-01');
create table pet (owner ref references owner, code char(4) references owner (code), seen timestamp references owner (day));
insert into pet (owner) values (1);
insert into pet (code) values ('ab');
insert into pet (seen) values ('2024-05-01 13:00');
select * from pet order by 1, 2;
create extension citext;
create collation blind (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
create type mood as enum ('low', 'high');
create type pair as (a numeric, b text);
create domain label as varchar(9);
create domain numbers as int[];
set timezone = 'Europe/Berlin';
-- For each step, how many referencing rows there are afterwards, or its error.
create function try(referenced text, referencing text, key text, one text, other text) returns text language plpgsql as $$
declare
  step text;
  outcome text := '';
begin
  execute format('create table p (k %s primary key); create table c (k %s); insert into p values (%L)', referenced, referencing, key);
  foreach step in array array[
    format('insert into c values (%L)', one),
    'alter table c add foreign key (k) references p on delete cascade',
    format('insert into c values (%L)', one),
    format('insert into c values (%L)', other),
    format('update c set k = %L', other),
    'delete from p',
    'alter table c drop constraint c_k_fkey, add foreign key (k) references p',
    format('insert into p values (%L); insert into c values (%L)', key, one),
    'delete from p',
    'with gone as (delete from p returning k) insert into p table gone'
  ] loop
    begin
      execute step;
      outcome := outcome || ' ' || (select count(*) from c);
    exception when others then
      outcome := outcome || ' ' || sqlstate;
    end;
  end loop;
  drop table c, p;
  return outcome;
end $$;
select try('int2', 'int8', '1', '1', '65537');
select try('int8', 'ref', '1', '1', '2');
select try('ref', 'int2', '1', '1', '2');
select try('numeric', 'ref', '1.0', '1', '2');
select try('float4', 'float8', '0.1', '0.10000000149011612', '0.1');
select try('float8', 'float4', '0.10000000149011612', '0.1', '0.2');
select try('float4', 'int4', '16777216', '16777217', '3');
select try('float4', 'numeric', '0.1', '0.1', '0.2');
select try('oid', 'int4', '4294967295', '-1', '1');
select try('text', 'char(4)', 'ab', 'ab', 'abc');
select try('varchar', 'char(4)', 'ab ', 'ab', 'ab');
select try('char(4)', 'text', 'ab', 'ab ', 'abc');
select try('char(4)', 'label', 'ab', 'ab ', 'abc');
select try('label', 'text', 'ab', 'ab', 'ab ');
select try('name', 'text', 'ab', 'ab', 'AB');
select try('text', 'name', 'ab', 'ab', 'AB');
select try('text', '"char"', 'a', 'a', 'b');
select try('text', 'citext', 'ab', 'ab', 'AB');
select try('citext', 'citext', 'ab', 'AB', 'b');
select try('text collate blind', 'text', 'ab', 'AB', 'b');
select try('text collate blind', 'char(3) collate "C"', 'ab', 'AB', 'b');
select try('text', 'text collate blind', 'ab', 'ab', 'b');
select try('date', 'timestamp', '2024-05-01', '2024-05-01', '2024-05-01 13:00');
select try('date', 'timestamptz', '2024-05-01', '2024-05-01', '2024-05-01 00:00+00');
select try('timestamp', 'date', '2024-05-01', '2024-05-01', '294277-01-01');
select try('timestamptz', 'timestamp', '2024-05-01 10:00+00', '2024-05-01 12:00', '2024-05-01 10:00');
select try('interval', 'time', '1 day', '24:00', '01:00');
select try('inet', 'cidr', '10.0.0.0/8', '10/8', '10/9');
select try('varbit', 'bit(3)', '101', '101', '100');
select try('bit(3)', 'varbit', '101', '101', '1010');
select try('macaddr8', 'macaddr', '08:00:2b:ff:fe:01:02:03', '08:00:2b:01:02:03', '08:00:2b:01:02:04');
select try('mood', 'mood', 'low', 'low', 'high');
select try('pair', 'pair', '(1.0,a)', '(1.00,a)', '(1,b)');
select try('int[]', 'numbers', '{1}', '{1}', '{2}');
select try('numrange', 'numrange', '[1.0,2)', '[1,2)', '[1,2]');
-- The column's collation decides, not that of its index.
create table tag (name text);
create unique index on tag (name collate blind);
create table tagged (name text references tag (name));
insert into tag values ('ab');
insert into tagged values ('AB');
-- Several columns, into partitions.
create table slot (room char(3), day date, primary key (day, room)) partition by range (day);
create table slot_old partition of slot for values from (minvalue) to ('2024-01-01');
create table slot_new partition of slot default;
create table booking (room text, at timestamp, foreign key (room, at) references slot (room, day) on update cascade);
insert into slot values ('a', '2023-05-01');
insert into booking values ('a ', '2023-05-01');
update slot set room = 'b', day = day + 366;
table booking;
-- An action needs no privilege on the schema of a domain's base type.
begin;
create role parcel_owner;
create schema hidden;
create type hidden.code as (number int);
create domain depot_code as hidden.code;
create table depot (code depot_code primary key);
create table parcel (depot depot_code references depot on delete cascade);
insert into depot values ('(1)'), ('(2)');
insert into parcel table depot;
alter table parcel owner to parcel_owner;
delete from depot where (code).number = 1;
table parcel;
rollback;
