redoubt start -D data
example redoubt_session_memory
printed 'SELECT pid'
