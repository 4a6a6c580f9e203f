-- Each class has three spellings of each key, which are equal and print differently. The checks keep long values out of them.
CREATE VIEW spellings AS
SELECT class, spelling, (('{ann,Ann,ANN}'::text[])[spelling + 1] || class)::citext AS name, round(class, spelling) AS amount,
       make_interval(days => class - spelling, hours => 24 * spelling) AS span, jsonb_build_array(round(class, spelling)) AS doc
FROM generate_series(1, 150) class, generate_series(0, 2) spelling;

-- Only the entries of source 0 have a `given` that is no number. No class ends with one of them.
CREATE TABLE sources (source int PRIMARY KEY, is_numeric bool);
INSERT INTO sources VALUES (0, false), (1, true), (2, true);
CREATE TABLE entries AS
SELECT class * 100 + source * 10 + (class + spelling) % 3 AS id, class, name, amount, span, doc, source,
       CASE source WHEN 0 THEN 'maybe' ELSE ((class + source * spelling) % 3)::text END AS given
FROM spellings, sources WHERE (class + source + spelling) % 4 > 0;
ALTER TABLE entries ADD CHECK (length(concat(name, amount, doc, given)) < 99);
CREATE INDEX ON entries (class);
CREATE INDEX ON entries (name);
CREATE INDEX ON entries ((name::text));
CREATE INDEX ON entries (amount);
CREATE INDEX ON entries ((amount::text));
CREATE INDEX ON entries (span);
CREATE INDEX ON entries (doc);
CREATE INDEX ON entries ((doc::text));

CREATE TABLE sought AS SELECT *, class % 3 AS number FROM spellings WHERE class IN (4, 77);
ALTER TABLE sought ADD CHECK (length(concat(name, amount, doc)) < 99);
ANALYZE sources, entries, sought;
