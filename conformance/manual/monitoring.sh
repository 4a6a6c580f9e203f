export no_proxy='*'
example console_address 8432 $http_port
curl -qsf "http://127.0.0.1:$http_port/" >/dev/null
redoubt stop -D data
example readyz 9187 $http_port
printed '200 OK'
example redoubt_session_history
