-- Functions that take another way with long arguments.
select n, md5(string_agg(sqrt(x)::text, ',' order by x)) from unnest('{1990,3980,3993,4000,4001,9002,20003}'::int[]) n, lateral (values (repeat('9', n)::numeric), (('1e' || n)::numeric), (('2e' || n)::numeric + 1e-999), (repeat('7', n / 2)::numeric ^ 2), (repeat('7', n / 2)::numeric ^ 2 - 1)) v (x) group by n order by n;
select md5(sqrt(repeat('31', 65000)::numeric)::text);
-- Patterns that are too long for a thread to keep, in turn and with other flags.
select i, regexp_like('Ab', repeat(' ', 270000) || (array['a', 'b', 'c'])[i % 3 + 1], (array['x', 'xi'])[i % 2 + 1]) from generate_series(1, 18) i;
create extension ltree;
select paths ? '{x.*,*.d}'::lquery[], paths ? '{x.*,*.e}'::lquery[], paths ?~ '*.c.*', paths ?@ 'd & !a', paths ?@> 'c.d.e', paths ?<@ 'b' from cast('{a.b,b.c,c.d}' as ltree[]) paths;
drop extension ltree;
