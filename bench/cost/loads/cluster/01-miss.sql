-- pgbench: --random-seed=time
\set key random(1, 5000)
SELECT balance FROM accounts WHERE key = :key;
