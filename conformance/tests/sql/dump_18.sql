-- A schema with what PostgreSQL 16 to 18 added.
CREATE EXTENSION btree_gist;
CREATE COLLATION fast (provider = builtin, locale = 'PG_UNICODE_FAST');
CREATE DOMAIN quantity AS int CONSTRAINT quantity_given NOT NULL CHECK (VALUE < 1_000_000);
CREATE TABLE item (
    id uuid DEFAULT uuidv7() PRIMARY KEY,
    name text STORAGE MAIN COLLATE fast CONSTRAINT item_named NOT NULL,
    stock quantity,
    price numeric CONSTRAINT cheap CHECK (price < 0x10) NOT ENFORCED,
    gross numeric GENERATED ALWAYS AS (price * 1.2),
    lasts interval DEFAULT 'infinity',
    details text CHECK (details IS JSON OBJECT WITH UNIQUE KEYS)
);
INSERT INTO item (name, stock, price, details) VALUES ('bolt', 3, 99, '{"size": 4, "tags": ["a", "b"]}'), ('nut', 0, NULL, NULL);
ALTER TABLE item ADD CONSTRAINT priced NOT NULL price NOT VALID;
COMMENT ON CONSTRAINT item_named ON item IS 'for the label';
CREATE INDEX ON item (JSON_VALUE(details::jsonb, '$.size' RETURNING int));
CREATE STATISTICS ON name, price FROM item;
CREATE TABLE special (note text NOT NULL NO INHERIT) INHERITS (item);

CREATE TABLE room (id int, open daterange, PRIMARY KEY (id, open WITHOUT OVERLAPS));
CREATE TABLE stay (room int, days daterange, gift uuid REFERENCES item NOT ENFORCED, FOREIGN KEY (room, PERIOD days) REFERENCES room);
INSERT INTO room VALUES (1, '[2027-01-01,2027-02-01)'), (1, '[2027-02-01,2027-03-01)');
INSERT INTO stay VALUES (1, '[2027-01-30,2027-02-03)', uuidv4());
CREATE TABLE event (id int GENERATED ALWAYS AS IDENTITY, day date NOT NULL) PARTITION BY RANGE (day);
CREATE TABLE event_rest PARTITION OF event DEFAULT;
INSERT INTO event_rest (day) VALUES ('2027-01-01');

CREATE VIEW tags AS SELECT name, t.* FROM item, JSON_TABLE(details::jsonb, '$' COLUMNS (
    n FOR ORDINALITY, size int DEFAULT 0 ON EMPTY, NESTED '$.tags[*]' COLUMNS (tag text PATH '$'))) t;
CREATE VIEW summary AS SELECT JSON_OBJECT('names': JSON_ARRAYAGG(name ORDER BY name) RETURNING jsonb) AS names,
    any_value(gross), now() AT LOCAL AS seen FROM (SELECT name, gross FROM item);
CREATE FUNCTION restock(wanted text) RETURNS TABLE (action text, before int, after int) BEGIN ATOMIC
    MERGE INTO item i USING (SELECT wanted AS name) s ON i.name = s.name
    WHEN MATCHED THEN UPDATE SET stock = i.stock + 1
    WHEN NOT MATCHED BY SOURCE THEN DELETE
    RETURNING merge_action(), old.stock, new.stock;
END;
GRANT MAINTAIN, SELECT ON item TO pg_monitor;
GRANT ALL ON room TO pg_monitor;
CREATE PUBLICATION items FOR TABLE item WITH (publish_generated_columns = stored);
