CREATE TABLE docs (id int, body jsonb, tags text[], numbers int[], words text, vector tsvector, amount numeric(12, 2));
INSERT INTO docs
SELECT g,
    CASE g % 500 WHEN 0 THEN NULL WHEN 1 THEN '["a", null]' WHEN 2 THEN '"a"' WHEN 3 THEN '{"ip": null, "items": []}'
        ELSE jsonb_build_object('ip', '10.0.' || g % 7, 'n', g % 100, 'items', jsonb_build_array(
            jsonb_build_object('sku', g % 300, 'qty', g % 7), jsonb_build_object('sku', 1.50, 'qty', g % 3))) END,
    CASE g % 11 WHEN 0 THEN NULL WHEN 1 THEN '{}' WHEN 2 THEN ARRAY['t3', NULL] ELSE ARRAY['t' || g % 50, 'u' || g % 100] END,
    CASE g % 13 WHEN 0 THEN NULL WHEN 1 THEN '{}' WHEN 2 THEN '{{1,2},{3,4}}' WHEN 3 THEN '[0:2]={5,NULL,7}' ELSE ARRAY[g % 4, g % 9, 8] END,
    format('w%s x%s y%s', g % 20, g % 6, g), format('w%s:1 x%s:2A y%s:7', g % 20, g % 6, g)::tsvector, g % 9973 / 7.0 - 300
FROM generate_series(1, 20000) g;
ANALYZE docs;
