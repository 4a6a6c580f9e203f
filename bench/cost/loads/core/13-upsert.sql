\set i random(1, 1000)
insert into counter values (:i, 1) on conflict (id) do update set n = counter.n + 1;
