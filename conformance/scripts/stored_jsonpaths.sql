-- A stored path keeps its meaning, even if its printed form does not parse or means something else.
CREATE TABLE paths (id serial, path jsonpath);
INSERT INTO paths (path) VALUES
    ('(!($.a == 1)).type()'), ('(1 * -2).abs() + 3'), ('($.a * $.b).abs() + 3'), ('$.list[($.a + $.b).abs()]'),
    ('(($.a == 1) is unknown).type()'), ('(exists($.c)).type()'), ('($.a like_regex "x").type() == "null"'),
    ('$.a - ($.b - 1)'), ('strict - - $.a');
SELECT path, jsonb_path_query('{"a": -2, "b": 3, "list": [7, 8]}', path) FROM paths ORDER BY id;
CREATE VIEW product AS SELECT jsonb_path_query('{"a": -2, "b": 3}', '($.a * $.b).abs() + 3');
TABLE product;
-- The printed form of a long sum is nested much deeper than its input.
TRUNCATE paths;
INSERT INTO paths (path) SELECT ('1' || repeat(' + 1', 1500))::jsonpath;
SELECT length(path::text), jsonb_path_query('0', path) FROM paths;
TRUNCATE paths;
INSERT INTO paths (path) SELECT ('$' || repeat('?(!exists(@', 400) || repeat('))', 400))::jsonpath;
SELECT length(path::text), jsonb_path_exists('0', path) FROM paths;
