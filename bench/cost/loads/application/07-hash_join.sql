-- transactions: 20
select count(*), max(t.name) from sale s join tenant t on t.id = s.tenant where t.region <> 'region 3';
