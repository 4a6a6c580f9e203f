redoubt start -D data
example 'ctl upgrade'
printed 'all members run redoubt'
example 'ctl check'
printed 'no damage'
example '--to 18 --check'
example '--to 18'
expect 18 "SELECT current_setting('server_version_num')::int / 10000"
