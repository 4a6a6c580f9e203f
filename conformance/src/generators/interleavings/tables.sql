-- Statements meet the rows with an id below 100. The others make indexes worth using.
CREATE TABLE plain (id int PRIMARY KEY, team int, n int);
CREATE INDEX ON plain (team);
CREATE INDEX ON plain (id) WHERE n < 3;
CREATE VIEW shown AS SELECT * FROM plain WHERE n <> 4;
CREATE TABLE parted (id int PRIMARY KEY, team int, n int) PARTITION BY RANGE (id);
CREATE TABLE parted_low PARTITION OF parted FOR VALUES FROM (0) TO (3);
CREATE TABLE parted_high (n int, team int, id int NOT NULL);
ALTER TABLE parted ATTACH PARTITION parted_high DEFAULT;
CREATE INDEX ON parted (id) WHERE n < 3;
CREATE TABLE inherited (id int PRIMARY KEY, team int, n int);
CREATE TABLE heir (note text, PRIMARY KEY (id)) INHERITS (inherited);
CREATE TABLE watched (id int PRIMARY KEY, team int, n int);
CREATE TABLE journal (entry text);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO journal VALUES (concat(TG_WHEN, ' ', TG_OP, OLD, NEW));
  RETURN coalesce(NEW, OLD);
END $$;
CREATE TRIGGER early BEFORE UPDATE OR DELETE ON watched FOR EACH ROW EXECUTE FUNCTION note();
CREATE TRIGGER late AFTER UPDATE OR DELETE ON watched FOR EACH ROW EXECUTE FUNCTION note();
INSERT INTO plain SELECT i, i, i FROM generate_series(100, 700) i;
INSERT INTO parted TABLE plain;
INSERT INTO heir TABLE plain;
INSERT INTO watched TABLE plain;

CREATE TABLE member (team int, id int);
CREATE INDEX ON member (team);
INSERT INTO member SELECT i / 3, i * 2 / 3 FROM generate_series(0, 300) i;
CREATE TABLE rate (id int PRIMARY KEY, k int) PARTITION BY HASH (id);
CREATE TABLE rate_0 PARTITION OF rate FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE rate_1 PARTITION OF rate FOR VALUES WITH (MODULUS 2, REMAINDER 1);
INSERT INTO rate VALUES (0, 1), (1, 2), (2, NULL), (4, 1), (5, 3);
CREATE VIEW doubled AS SELECT id, k * 2 AS k FROM rate;

CREATE TABLE parent (id int PRIMARY KEY, n int);
CREATE TABLE cascaded (id int, parent int REFERENCES parent ON DELETE CASCADE ON UPDATE CASCADE, n int);
CREATE TABLE nulled (id int, parent bigint REFERENCES parent ON DELETE SET NULL ON UPDATE SET NULL, n int);
CREATE TABLE defaulted (id int, parent int DEFAULT 0 REFERENCES parent ON DELETE SET DEFAULT ON UPDATE SET DEFAULT, n int);
CREATE TABLE restricted (id int, parent int REFERENCES parent ON DELETE RESTRICT ON UPDATE RESTRICT, n int);
CREATE TABLE checked (id int, parent int REFERENCES parent, n int);
CREATE TABLE decimal_parent (id numeric PRIMARY KEY, n int);
CREATE TABLE converted (id int, parent int REFERENCES decimal_parent ON DELETE CASCADE, n int);
CREATE TABLE parted_parent (id int PRIMARY KEY, n int) PARTITION BY LIST (id);
CREATE TABLE parted_parent_low PARTITION OF parted_parent FOR VALUES IN (0, 1, 4);
CREATE TABLE parted_parent_high PARTITION OF parted_parent DEFAULT;
CREATE TABLE parted_child (id int, parent int REFERENCES parted_parent ON DELETE CASCADE ON UPDATE CASCADE, n int)
  PARTITION BY LIST (parent);
CREATE TABLE parted_child_low PARTITION OF parted_child FOR VALUES IN (0, 1, 3);
CREATE TABLE parted_child_high PARTITION OF parted_child DEFAULT;
ANALYZE plain, parted, inherited, heir, watched, member, rate;
