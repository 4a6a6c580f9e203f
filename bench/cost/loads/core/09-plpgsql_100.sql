select triangle(100);
