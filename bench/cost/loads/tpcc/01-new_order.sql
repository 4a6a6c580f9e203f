-- transactions: 100
\set seed random(1, 1000000)
begin;
select setseed(:seed / 1e6);
select enter_order(1, 1) is not null as entered \gset
\if :entered
commit;
\else
rollback;
\endif
