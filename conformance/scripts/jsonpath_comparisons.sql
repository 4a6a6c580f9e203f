-- Comparisons in jsonpath, of scalars and of everything else.
SELECT path, string_agg(coalesce(jsonb_path_match(doc, path::jsonpath, silent => true)::text, '?'), ' ' ORDER BY at) AS lax,
       string_agg(coalesce(jsonb_path_match(doc, ('strict ' || path)::jsonpath, silent => true)::text, '?'), ' ' ORDER BY at) AS strict
FROM unnest('{2, "\"ab\"", "null", true, "[1,2]", "{}", "{\"a\":2.0}", "{\"a\":\"ab\"}", "{\"a\":null}", "{\"a\":[1,2]}",
              "{\"a\":{\"b\":2},\"c\":2}", "[{\"a\":2}]", "{\"a\":[{\"b\":2}]}"}'::jsonb[]) WITH ORDINALITY d (doc, at),
     unnest(ARRAY['$ == 2', '$ != true', '$.a == 2', '1 < $.a', '$.a != "ab"', '$.a.b >= $.c', '$.a.b == 2', '$.a starts with "a"',
                  '$ starts with "a"', 'exists($ ? (@.a > 1))', 'exists($.a ? (@ == 2))', '($.a == $.a) is unknown']) path
GROUP BY path ORDER BY path COLLATE "C";
SELECT jsonb_path_query_array('["2020-01-01"]', path::jsonpath)
FROM unnest(ARRAY['$[*].datetime() ? (@ == "2020-01-01")', '$[*].datetime() ? (@ starts with "2020")', '$[*].datetime() ? (@ == @)',
                  '$[*].type() ? (@ == "string")', '$[*].size() ? (@ == 1)']) path;
