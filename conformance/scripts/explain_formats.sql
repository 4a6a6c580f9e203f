create table t (a int, b text);
explain (format json, costs off) select * from t where b < 'x&"y' order by a, b;
explain (format xml, costs off) select * from t where b < 'x&"y' order by a, b;
explain (format yaml, costs off) select * from t where b < 'x&"y' order by a, b;
explain (format yaml, analyze, costs off, timing off, summary off) select 1;
