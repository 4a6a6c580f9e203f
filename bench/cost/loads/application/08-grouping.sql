-- transactions: 20
select product, count(*), sum(amount) from sale group by product order by 3 desc;
