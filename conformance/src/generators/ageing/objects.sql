CREATE EXTENSION IF NOT EXISTS citext;
CREATE ROLE bound IN ROLE postgres;
CREATE SCHEMA ageing;
CREATE TABLE ageing.log (entry text);
GRANT USAGE ON SCHEMA ageing TO PUBLIC;
GRANT INSERT ON ageing.log TO PUBLIC;
-- A subscriber that has the last of these has everything before it.
CREATE TABLE ageing.marks (number int);

-- Hexadecimal digits that leave the row. For an odd number they cannot be compressed; for 5 they fill several pages.
-- As a key, each value fits both servers or neither: up to twice PostgreSQL's limit, Redoubt accepts some.
CREATE FUNCTION ageing.long(n int) RETURNS text IMMUTABLE LANGUAGE sql AS $$
    SELECT string_agg(md5((n + n % 2 * i)::text), '' ORDER BY i) FROM generate_series(1, CASE n WHEN 5 THEN 560 ELSE 180 END) i
$$;
CREATE FUNCTION ageing.words(n int) RETURNS text[] IMMUTABLE LANGUAGE sql AS $$
    SELECT array_agg(md5((n + n % 2 * i)::text) ORDER BY i) FROM generate_series(1, 180) i
$$;
CREATE FUNCTION ageing.brief(whole text) RETURNS text IMMUTABLE LANGUAGE sql AS $$ SELECT left(whole, 50) || ' ' || md5(whole) $$;

CREATE FUNCTION ageing.log_row() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO ageing.log VALUES (concat_ws(' ', TG_OP, ageing.brief(OLD::text), ageing.brief(NEW::text)));
    RETURN NULL;
END $$;
CREATE FUNCTION ageing.pass_row() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE FUNCTION ageing.rebuild_row() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    RETURN jsonb_populate_record(NEW, '{"no such column": 1}');
END $$;
