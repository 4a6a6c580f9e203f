\set i random(1, 49900)
\set j :i + 99
select distinct c from doc where id between :i and :j order by c;
