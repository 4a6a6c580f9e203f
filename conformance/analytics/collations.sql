\connect shop
SELECT city, count(*) FROM orders GROUP BY city ORDER BY city;
SELECT DISTINCT city COLLATE "sv-x-icu" FROM orders ORDER BY 1 DESC NULLS LAST;
SELECT city, land, id FROM orders ORDER BY land, city, id LIMIT 2;
SELECT min(city), max(city), min(land), max(city COLLATE "C"), string_agg(DISTINCT city, ',') FROM orders;
SELECT array_agg(id ORDER BY city COLLATE "sv-x-icu", id), percentile_disc(0.5) WITHIN GROUP (ORDER BY city::text) FROM orders WHERE id < 8;
SELECT DISTINCT ON (land) land, city FROM orders ORDER BY land, city;
SELECT city, max(place) FROM (SELECT city, rank() OVER (PARTITION BY land ORDER BY city) AS place FROM orders) s GROUP BY 1 ORDER BY 2;
