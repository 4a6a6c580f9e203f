-- transactions: 100
insert into member(id, email) select i, 'Name@Example.org' from generate_series(1, 20) i;
