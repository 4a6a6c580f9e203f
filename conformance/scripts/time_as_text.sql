-- A time of day prints alike under all settings, so its text can be stored and indexed. Reading one is not immutable.
CREATE TABLE shift (starts time, ends timetz, label text GENERATED ALWAYS AS ('from ' || starts) STORED);
CREATE INDEX ON shift ((starts::text)) WHERE ends::text LIKE '%+02';
INSERT INTO shift VALUES ('8:00', '16:00+02') RETURNING label;
CREATE INDEX ON shift ((label::time));
DROP TABLE shift;
