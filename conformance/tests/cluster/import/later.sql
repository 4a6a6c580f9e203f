-- What a source of PostgreSQL 18 has and one of 15 lacks.
CREATE EXTENSION btree_gist;
CREATE EXTENSION pg_stat_statements;
CREATE ROLE staff;
CREATE ROLE warden;
CREATE ROLE clerk NOINHERIT;
GRANT staff TO warden WITH ADMIN OPTION, INHERIT FALSE, SET FALSE;
GRANT staff TO clerk WITH INHERIT TRUE GRANTED BY warden;
GRANT staff, pg_maintain TO clerk;
CREATE TABLE stays (
    room int, during daterange, price int CONSTRAINT priced NOT NULL CHECK (price > 0) NOT ENFORCED,
    gross int GENERATED ALWAYS AS (price * 2), id uuid DEFAULT uuidv7(), kept interval DEFAULT 'infinity',
    PRIMARY KEY (room, during WITHOUT OVERLAPS)
);
INSERT INTO stays VALUES (1, '[2027-01-01,2027-01-05)', -1), (1, '[2027-01-05,)', 2);
ALTER TABLE stays OWNER TO warden, ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
GRANT ALL ON stays TO staff;
GRANT MAINTAIN ON stays TO clerk;
CREATE PUBLICATION theirs FOR TABLE stays WITH (publish_generated_columns = stored);
