-- Roots, logarithms and powers, at the sizes where their method changes.
SELECT x, sqrt(x), ln(x), log(x), power(x, 0.3)
FROM unnest('{1, 10, 100, 0.1, 0.9976, 0.9978, 9.976, 9.978, 1.005, 0.99999999, 1.00000001, 2.25, 1e-20, 1e30,
    99999999999999999999999999999999999999, 2.000000000000000000000000000000000000000000000001,
    2.0000000000000000000000000000000000000000000000001}'::numeric[]) x \g (format=unaligned)
SELECT ln(1e100000), log(2, 1024), log(1e40), log(0.001);
SELECT md5(string_agg(concat_ws(' ', sqrt(x), ln(x), log(x), log(7, x), power(x, -1.25)), ',' ORDER BY g))
FROM generate_series(1, 1000) g, LATERAL (SELECT (g::bigint * g * 7919 % 1000003 || 'e' || g % 31 - 20)::numeric) v(x);
