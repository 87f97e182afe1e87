module millstream

go 1.27
