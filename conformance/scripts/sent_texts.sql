-- Text that is only sent reads the same among NULLs, long values and older rows, whichever rows are passed over.
\pset format unaligned \pset tuples_only on \pset null NULL
create table t (id int primary key, gone text, a text, b varchar(8), c char(4), j json, n name, big text);
alter table t alter big set storage external;
insert into t values (1, 'x', 'older', 'b1', 'c', '{"a":  1}', 'n', 'short');
alter table t drop gone, add later text default 'missing', alter b type text;
insert into t values (2, 'zwölf', '', '', '[]', '', null, 'own'), (3, null, 'b3', null, null, null, '', null),
  (4, 'beside a long one', null, 'c4', 'null', 'n4', repeat('long ', 3000), null), (5, repeat('é', 70), 'b5', 'c5', '5', 'n5', 'five', '');
update t set id = 6 where id = 2;
select format('set enable_seqscan = %s; set enable_indexscan = %s; set enable_bitmapscan = %s', way = 1, way = 2, way = 3),
  'select later, id, n, j, c, b, a from t where id > 0',
  'select a, b, later from t where id > 0 offset 2 limit 1',
  'select big, a from t where id > 3 offset 1',
  'select a, a, b, length(b), c from t where id > 0 and n <> ''n''',
  'select a, b, (select max(u.c) from t u where u.b = t.b) from t where id > 4'
from generate_series(1, 3) way \gexec
reset all;
select big from t where id = 4 \gset
select length(:'big');
prepare one(int) as select a, b, later from t where id = $1;
select format('execute one(%s)', 1 + i % 6) from generate_series(1, 12) i \gexec
set client_encoding = 'KOI8R';
select a from t where id = 6;
reset client_encoding;
drop table t;
