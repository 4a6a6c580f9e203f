# In the directory that `make package` fills: POSTGRES_PASSWORD=... docker compose up
services:
  redoubt:
    build: .
    environment:
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?choose a password for the role postgres}
    ports:
      - "127.0.0.1:5432:5432"
    volumes:
      - data:/var/lib/redoubt
    restart: unless-stopped
    # Time to end the sessions and archive the last records.
    stop_grace_period: 1m

volumes:
  data:
