-- transactions: 40
\set i random(1, 49000)
\set j :i + 999
select email from person where id between :i and :j order by email offset 999;
