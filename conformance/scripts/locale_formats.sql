-- lc_time, lc_numeric, lc_monetary and lc_messages.
\pset format unaligned
\pset tuples_only on
SET lc_messages = 'en_US.UTF-8'; SET lc_monetary = 'en_US.UTF-8'; SET lc_numeric = 'en_US.utf8'; SET lc_time = 'en_US.UTF-8';
SHOW lc_numeric;
SET lc_time = 'xx_XX.UTF-8';
SELECT to_char(date '2025-03-01', 'TMMonth|TMDY|Month|'), to_char(1234.5, 'L9G999D99'), (-1234.5)::money;
CREATE FUNCTION formats(locale text) RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE
  day text; number text; amount text;
BEGIN
  PERFORM set_config(name, locale || '.UTF-8', true) FROM unnest('{lc_time,lc_numeric,lc_monetary}'::text[]) name;
  day := to_char(date '2025-03-05', 'TMDay DD TMMonth YYYY');
  RETURN NEXT concat_ws('|', day, to_date(day, 'TMDay DD TMMonth YYYY'), to_char(timestamp '2025-08-02', 'TMMON TMmonth TMDy Mon'));
  number := to_char(-1234567.891, 'L9G999G999D99');
  RETURN NEXT concat_ws('|', number, to_number(number, 'L9G999G999D99'), to_char(12.5::float8, '9G999D9'), to_char(1234, '9G999'),
    to_char(1234.5, '9,999.9'), to_char(0.5, 'FM0D99S'));
  amount := (-1234567.891)::money;
  RETURN NEXT concat_ws('|', amount, amount::money::numeric, 5::money, 0.05::money, '12'::text::money::numeric);
END $$;
SELECT locale, formats(locale) FROM unnest('{de_DE,fr_FR,ja_JP,ru_RU,de_CH,pt_BR,en_IN,nl_NL}'::text[]) locale;
SET lc_time = 'de_DE.UTF-8';
SELECT to_date('1 MÄRZ 2025', 'DD TMMonth YYYY'), to_date('okt 2025', 'TMMon YYYY'), to_date('March 2025', 'Month YYYY');
SELECT to_date('March 2025', 'TMMonth YYYY');
SELECT to_char(interval '1 month', 'TMMonth');
-- A stored amount keeps its smallest units, and a kept plan follows the setting.
CREATE TABLE price (amount money DEFAULT '1.50');
INSERT INTO price DEFAULT VALUES;
PREPARE prices AS SELECT amount, amount::numeric, 2::money, to_char(1.5, '9D9') FROM price;
EXECUTE prices;
SET lc_monetary = 'ja_JP.UTF-8'; SET lc_numeric = 'de_DE.UTF-8';
EXECUTE prices;
SELECT '￥1,234.5'::money;
SET lc_monetary = 'de_DE.UTF-8';
SELECT '1.234,567 €'::money, '(€ 3)'::money, '3,1-'::money, '{"1,50 €"}'::money[];
SELECT '$3'::money;
RESET ALL;
SET lc_monetary = 'C'; SET lc_numeric = 'C';
EXECUTE prices;
