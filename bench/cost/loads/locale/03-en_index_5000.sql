-- transactions: 10
create index sampled on sample (email);
drop index sampled;
