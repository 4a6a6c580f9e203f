-- A default needs only an assignment cast to its parameter's type.
CREATE FUNCTION label(prefix text, amount int DEFAULT 2.6, suffix text DEFAULT 7) RETURNS text
    LANGUAGE sql AS 'SELECT prefix || amount || suffix';
SELECT label('a'), label('a', 1), label('a', suffix => 'z');
CREATE FUNCTION same(given anyelement DEFAULT 1.5) RETURNS anyelement LANGUAGE sql AS 'SELECT given';
SELECT same(), same(true);
