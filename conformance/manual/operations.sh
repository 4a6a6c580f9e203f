example 'redoubt status -D data'
printed healthy
for command in 'apt install' 'install -m 600' 'tar -C' 'docker compose'; do
    skip "$command" 'It changes the system. The tests of the package and the container cover it.'
done
