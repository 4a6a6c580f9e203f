# Takes Django's sample layers in and out again, by COPY and by INSERT. Nothing may change.
set -euo pipefail
psql -Xqc 'CREATE EXTENSION postgis'
database="PG:dbname=$PGDATABASE" data=django/tests/gis_tests/data
features() { ogr2ogr -f GeoJSON /vsistdout/ -nln layer -unsetFid -lco SIGNIFICANT_FIGURES=17 "$@" | sed 's/,$//' | sort; }
same() { [ "$1" = "$2" ] && [[ $1 == *coordinates* ]] || { diff <(echo "$1") <(echo "$2") | cut -c-300; return 1; }; }

for copy in YES NO; do
    for layer in cities counties interstates; do
        ogr2ogr --config PG_USE_COPY $copy -overwrite -lco LAUNDER=NO -lco PRECISION=NO "$database" "$data/$layer/$layer.shp"
        same "$(features "$data/$layer/$layer.shp")" "$(features "$database" $layer)"
    done
done
same "$(features -spat -100 25 -90 35 $data/cities/cities.shp)" "$(features -spat -100 25 -90 35 "$database" cities)"
[ "$(ogrinfo -so $data/cities/cities.shp cities | grep Extent)" = "$(ogrinfo -so "$database" cities | grep Extent)" ]

ogr2ogr -nln on_globe -lco GEOM_TYPE=geography -lco LAUNDER=NO "$database" $data/cities/cities.shp
same "$(features $data/cities/cities.shp)" "$(features "$database" on_globe)"

# GDAL adds a system that EPSG lacks to spatial_ref_sys.
ogr2ogr -nln projected -t_srs '+proj=laea +lat_0=33 +lon_0=-97 +datum=WGS84' "$database" $data/cities/cities.shp
[ "$(psql -XAtc 'SELECT count(*) FROM cities c JOIN projected p ON ST_DWithin(c.wkb_geometry, ST_Transform(p.wkb_geometry, 4326), 1e-7)')" = 3 ]
