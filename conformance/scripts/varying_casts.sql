-- Only what is written in a generation expression has to be immutable, not its cast to the column's type.
SET TimeZone = 'Asia/Tokyo';
CREATE TABLE stamped (
    at timestamp,
    zoned timestamptz GENERATED ALWAYS AS (at) STORED,
    shown text GENERATED ALWAYS AS (at) STORED,
    later timestamp GENERATED ALWAYS AS (at + interval '1 hour') STORED);
INSERT INTO stamped VALUES ('2020-01-02 03:00');
ALTER TABLE stamped ALTER later TYPE timestamptz, ALTER zoned TYPE timestamp;
INSERT INTO stamped VALUES ('2021-01-02 03:00');
TABLE stamped;
ALTER TABLE stamped ADD written timestamptz GENERATED ALWAYS AS (at::timestamptz) STORED;
-- Under other settings it keeps its value until a column that it reads is assigned, or ON CONFLICT updates the row.
ALTER TABLE stamped ADD note text;
CREATE INDEX ON stamped (later);
CREATE UNIQUE INDEX ON stamped (at);
SET TimeZone = 'UTC';
UPDATE stamped SET note = 'kept' RETURNING later;
INSERT INTO stamped VALUES ('2020-01-02 03:00') ON CONFLICT (at) DO UPDATE SET note = 'kept' RETURNING later;
UPDATE stamped SET at = at WHERE at > '2021-01-01' RETURNING later;
SET enable_seqscan = off;
SELECT note, (SELECT count(*) FROM stamped WHERE later = s.later) FROM stamped s;
RESET enable_seqscan;
-- A constraint on a text that has changed since excludes no table.
CREATE TYPE mood AS ENUM ('calm', 'glad');
CREATE TABLE diary (m mood, days date[]);
CREATE TABLE calm_days (CHECK (m::text = 'calm'), CHECK (days::text = '{2020-01-02}')) INHERITS (diary);
INSERT INTO calm_days VALUES ('calm', '{2020-01-02}');
ALTER TYPE mood RENAME VALUE 'calm' TO 'still';
SET DateStyle = German;
SELECT count(*) FROM diary WHERE m::text = 'still';
SELECT count(*) FROM diary WHERE days::text = '{02.01.2020}';
RESET DateStyle;
-- Where the clocks skip an hour, the later of two local times is the earlier moment.
SET TimeZone = 'America/New_York';
CREATE TABLE moments (at timestamptz);
CREATE TABLE spring () INHERITS (moments);
INSERT INTO spring VALUES ('2024-03-10 03:20');
SELECT count(*) FROM moments WHERE at > timestamp '2024-03-10 03:10' AND at < timestamp '2024-03-10 02:30';
DROP TABLE stamped, diary, calm_days, moments, spring;
DROP TYPE mood;
