-- An empty picture makes an empty string of a number, and NULL of a time.
\pset format unaligned \pset tuples_only on \pset null NULL
select to_char(1, ''), to_char(1::int8, ''), to_char(1.5, ''), to_char(1::float4, ''), to_char('NaN'::float8, '');
select to_char(now(), ''), to_char(interval '1 day', ''), to_number('1', '');
