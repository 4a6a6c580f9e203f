# Loads a made-up town, and then a change to it.
set -euo pipefail
psql -Xqc 'CREATE EXTENSION postgis' -c 'CREATE EXTENSION hstore'
load() { osm2pgsql --slim --hstore --cache 10 --style "$GIS_ROOT/usr/share/osm2pgsql/default.style" -d "$PGDATABASE" -r opl "$@" -; }
check() { diff <(psql -XAtc "$1") <(echo "$2"); }

{
    for n in {10..99}; do echo "n$n v1 x13.40${n:0:1} y52.50${n:1} Tamenity=cafe,seats=$n"; done
    for w in {1..9}; do echo "w$w v1 Thighway=primary,name=street$w Nn${w}0,n${w}5,n${w}9"; done
    echo 'w20 v1 Nn11,n81,n88,n18,n11'
    echo 'w21 v1 Nn33,n53,n55,n35,n33'
    echo 'r1 v1 Ttype=multipolygon,leisure=park Mw20@outer,w21@inner'
} | load --create
check 'SELECT count(*), sum((tags -> $$seats$$)::int) FROM planet_osm_point' '90|4905'
check 'SELECT count(*) FROM planet_osm_roads' 9
check 'SELECT count(*) FROM planet_osm_polygon park JOIN planet_osm_point cafe ON ST_Contains(park.way, cafe.way)' 27

printf '%s\n' 'n19 v2 x13.5 y52.6' 'n22 v2 dD' | load --append
check 'SELECT count(*) FROM planet_osm_point' 88
check 'SELECT ST_AsText(ST_Transform(ST_EndPoint(way), 4326), 6) FROM planet_osm_line WHERE osm_id = 1' 'POINT(13.5 52.6)'
