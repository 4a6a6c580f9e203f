-- What is made cheap for repetition gives the same answers: PL/pgSQL's small expressions, statements of one message.
DO $$
DECLARE x int[] := '[0:1]={5,NULL}'; grid int[] := '{{1,2},{3,4}}'; nothing int[]; j jsonb := '[7]'; big int8 := 3; i int := 0;
BEGIN
    RAISE INFO '% % % % % %', x[i] - 1, x[i + 1] * 2, x[i + 2], x[x[1]], grid[1], j[i];
    RAISE INFO '% % % %', cardinality(grid), cardinality(nothing), nothing[1], big > i;
    x[cardinality(x)] := x[0] + 1;
    x[-2] := i;
    RAISE INFO '%', x;
    i := x[0] * 2147483647;
END $$;
CREATE TABLE t (a int PRIMARY KEY, b text);
INSERT INTO t VALUES (1, 'a') \; INSERT INTO t VALUES (2, 'b') \; INSERT INTO t VALUES (3, 'c') \; INSERT INTO t VALUES (2, 'd');
SELECT count(*) FROM t;
INSERT INTO t VALUES (1, '01') \; INSERT INTO t VALUES (2, '02') \; SELECT * FROM t WHERE a = 1 \; SELECT * FROM t WHERE a = 2 \;
ALTER TABLE t ALTER b TYPE int USING b::int, ADD c int DEFAULT 9 \; INSERT INTO t VALUES (3, '03') \; SELECT * FROM t WHERE a = 3;
INSERT INTO t VALUES (4, '4') \; INSERT INTO t VALUES (5, '5') \; COMMIT \; INSERT INTO t VALUES (6, '6') \; INSERT INTO t VALUES (7, 'x');
SELECT a FROM t ORDER BY a;
